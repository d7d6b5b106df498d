import { createTheme, Drawer, Menu, Modal } from '@mantine/core'
import i18next from 'i18next'

export const theme = createTheme({
  fontFamily: "'Pretendard Variable', system-ui, sans-serif",
  // The last font supplies Korean on a computer that has no Korean font.
  fontFamilyMonospace: "ui-monospace, Menlo, Consolas, monospace, 'Pretendard Variable'",
  primaryColor: 'sea',
  primaryShade: { light: 8, dark: 7 },
  colors: {
    sea: [
      '#e8f4f8',
      '#d2e6ee',
      '#a3ccdd',
      '#70b0cc',
      '#479abe',
      '#2e8cb5',
      '#1f85b1',
      '#0f729c',
      '#00658c',
      '#00577b',
    ],
  },
  defaultRadius: 'md',
  headings: { fontWeight: '650' },
  respectReducedMotion: true,
  components: {
    Menu: Menu.extend({ defaultProps: { withInitialFocusPlaceholder: false, withinPortal: false } }),
    PasswordInput: {
      defaultProps: {
        // The getter is evaluated on each render, so the label follows the language.
        get visibilityToggleButtonProps() {
          return { 'aria-label': i18next.t('layout.showPassword') }
        },
      },
    },
    // The header of a dialog must not have the role of the page header.
    Drawer: Drawer.extend({ defaultProps: { attributes: { header: { role: 'presentation' } } } }),
    Modal: Modal.extend({ defaultProps: { attributes: { header: { role: 'presentation' } } } }),
  },
})
